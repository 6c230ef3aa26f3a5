terraform {
  backend "consul" {}
}
resource "terraform_data" "payload" {
  triggers_replace = sensitive(file("payload"))
}
