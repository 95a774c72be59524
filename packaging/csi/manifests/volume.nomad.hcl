# The volume `example`, for `nomad volume create`.
id           = "example"
name         = "example"
type         = "csi"
plugin_id    = "lockstep"
capacity_min = "1GiB"

capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
