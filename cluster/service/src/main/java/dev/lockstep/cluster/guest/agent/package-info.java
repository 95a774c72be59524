/// Runs the guests of one host. [GuestService] watches the catalog and libvirt, [GuestAgent] carries out the
/// rules' decisions, and [GuestState] keeps definitions and firmware state in the cluster.
@NullMarked
package dev.lockstep.cluster.guest.agent;

import org.jspecify.annotations.NullMarked;
