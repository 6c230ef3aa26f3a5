module payments

go 1.27

require quorate v0.5.0

replace quorate => ../../../clients/go
