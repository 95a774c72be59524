/// The libvirt of one host and its machine: instances, migrations, firmware state, and whether a domain can
/// start.
///
/// The service is unprivileged. It reaches libvirt through the root helper `packaging/hooks/guest-helper`. A
/// simulation replaces [Libvirt].
@NullMarked
package dev.lockstep.cluster.guest.libvirt;

import org.jspecify.annotations.NullMarked;
