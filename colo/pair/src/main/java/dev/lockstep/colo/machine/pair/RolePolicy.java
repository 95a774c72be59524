package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Settings;

/// The decisions that depend on how a node gets its role. Every other class of the pair treats all nodes alike.
sealed interface RolePolicy permits AutomaticRole, FixedRole {
    /// Returns the policy of a node.
    static RolePolicy of(Settings settings) {
        return settings.negotiates() ? AutomaticRole.POLICY : FixedRole.POLICY;
    }

    /// Handles an event before the operations do, and returns whether that has consumed it.
    boolean handle(PairTransition t, Event event);

    /// Completes the start, as a secondary, of a node whose disk was last used as the primary.
    void startFormerPrimary(PairTransition t);

    /// Completes the start of a node that last served alone.
    void resumeAlone(PairTransition t);

    /// Lets a secondary act on the absence of a primary. It runs at every clock event.
    void awaitPrimary(PairTransition t);

    /// Whether a primary that can no longer serve may pass its role to the secondary without an operator.
    boolean handsOver(Settings settings);

    /// Whether a primary that is stopped passes its role to the secondary.
    boolean handsOverAtStop(Settings settings);

    /// Gives up the role because this node can no longer serve, and asks the secondary to take over.
    void handOver(PairTransition t, String reason);

    /// Gives up the role because the peer has been promoted.
    void depose(PairTransition t, String reason);

    /// Whether clients of a secondary are forwarded to the primary.
    boolean forwardsClients(PairState node);

    /// Whether clients of a secondary are guests that run ahead on the active disk.
    boolean runsGuestsAhead(PairState node);

    /// Whether a secondary accepts a new guest now.
    boolean admitsGuest(PairState node);

    /// Whether a secondary whose disk was last used as the primary can become the primary without a restart.
    boolean reclaimsRole();

    /// Returns the commands that advice and refusals recommend.
    Remedies remedies(PairState node);

    /// What an operator can do in the situations whose remedy depends on the policy. Each is a part of a sentence.
    ///
    /// @param splitBrain for two disks that have diverged, after one was chosen
    /// @param newPair for a secondary that was never in a pair
    /// @param absentPrimary for a secondary without a session
    /// @param changedDisk for a secondary whose disk was replaced or modified
    /// @param connectedPrimary for a secondary that is to be promoted during a session; empty if there is none
    record Remedies(
            String splitBrain, String newPair, String absentPrimary, String changedDisk, String connectedPrimary) {}
}
