# Variables set the addresses and the token of each server.
disable_mlock = true

storage "consul" {}

listener "tcp" {
  address     = "0.0.0.0:8200"
  tls_disable = true
}
