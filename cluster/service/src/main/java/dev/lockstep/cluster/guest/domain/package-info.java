/// Reads and edits the XML of a libvirt domain: its disks, media, firmware and identity, and what it needs of a
/// host. It does not contact libvirt.
@NullMarked
package dev.lockstep.cluster.guest.domain;

import org.jspecify.annotations.NullMarked;
