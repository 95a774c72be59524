/// The second layer of the hub: the rules that admit an agent, and the replication from an admitted one.
@NullMarked
package dev.lockstep.repagent.hub.admission;

import org.jspecify.annotations.NullMarked;
