/// The libvirt and the QEMU of simulated machines, and the scenarios of guests that run on them.
///
/// [Hypervisors] is the entry point. [LibvirtContract] keeps the fake true to the real libvirt.
@NullMarked
package dev.lockstep.cluster.simulation.libvirt;

import org.jspecify.annotations.NullMarked;
