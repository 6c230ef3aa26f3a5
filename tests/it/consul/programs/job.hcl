# Keeps the file `rendered` in the directory of the host equal to a template.
variable "directory" {
  type = string
}

job "shop" {
  group "shop" {
    task "shop" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "ln -s \"$PWD/local/settings\" ${var.directory}/rendered && exec sleep infinity"]
      }

      template {
        destination = "local/settings"
        change_mode = "noop"
        data        = <<-END
          host={{ key "shop/host" }} pool={{ keyOrDefault "shop/pool" "10" }} sale={{ keyExists "shop/sale" }}
          ls:{{ range ls "shop/flags" }} {{ .Key }}={{ .Value }}{{ end }}
          tree:{{ range tree "shop/flags" }} {{ .Key }}={{ .Value }}{{ end }}
        END
      }
    }
  }
}
