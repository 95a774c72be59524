/// The records of guests, and the rules that keep them running. `guest.agent` carries out the decisions.
///
/// The catalog holds one [Guest] record for each libvirt domain. There is no coordinator: each host applies
/// [GuestRules] to the record and to its own libvirt, and changes the record only by compare-and-swap. Four rules
/// keep a second instance from writing:
///
/// - A guest's volumes accept writes only from the hosts in [Guest#writers].
/// - A host starts a guest only after the primary of each volume has confirmed those writers in the record.
/// - A host enters itself in the record only while it has no instance.
/// - A migrated instance stays paused until the source has recorded that its own instance is gone.
@NullMarked
package dev.lockstep.cluster.guest;

import org.jspecify.annotations.NullMarked;
