# Runs the driver on every Nomad client that is a host of the cluster. It needs the task driver raw_exec.
variable "data_dir" {
  description = "The data_dir of the Nomad clients."
  default     = "/opt/nomad/data"
}

job "lockstep-csi" {
  type = "system"

  group "driver" {
    task "driver" {
      driver = "raw_exec"

      config {
        command = "lockstep"
        args    = ["csi"]
      }

      csi_plugin {
        id   = "lockstep"
        type = "monolith"

        # The task has no container, so it uses the client's own paths.
        stage_publish_base_dir = "${var.data_dir}/client/csi/monolith/lockstep"
        health_timeout         = "5m"
      }

      resources {
        memory = 256
      }
    }
  }
}
