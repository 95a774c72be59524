/// The set-up of a host: its files, joining through another host, the settings of etcd's members, the systemd
/// services, and the root helper that installs keys.
@NullMarked
package dev.lockstep.cluster.setup;

import org.jspecify.annotations.NullMarked;
