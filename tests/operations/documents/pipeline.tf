variable "password" {
  default   = "hunter22"
  sensitive = true
}

resource "terraform_data" "database" {
  triggers_replace = var.password
}

resource "terraform_data" "cache" {}

resource "terraform_data" "app" {
  # The plan's JSON lists these references in random order.
  triggers_replace = [
    terraform_data.database.id,
    terraform_data.database.output,
    terraform_data.cache.id,
    terraform_data.cache.output,
  ]

  provisioner "local-exec" {
    command = "echo applied >>runs"
  }
}
