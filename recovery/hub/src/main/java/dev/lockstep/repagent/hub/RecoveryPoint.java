package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.StartPoint;
import java.time.Instant;

/// A point in time to which a machine's disks can be restored. All disks are crash-consistent at it.
///
/// @param sequence the sequence number of the last write that it contains
/// @param time the time by the agent's clock, or by the hub's while the agent's is wrong
/// @param quiesced whether the guest's file systems were frozen
/// @param name the name given by the operator, or empty
public record RecoveryPoint(long sequence, Instant time, boolean quiesced, String name) {
    static RecoveryPoint of(StartPoint start) {
        return new RecoveryPoint(start.sequence(), start.time(), start.quiesced(), start.name());
    }
}
