# Variables set the address of the Consul API and the token.
disable_update_check = true

client {
  # Virtual machines may not report the speed of their processors.
  cpu_total_compute = 1000

  options = {
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }
}
