package dev.lockstep.repagent;

/// What an agent knows about a disk's files since a hub last accepted them. The protocol depends on the order.
public enum FileState {
    /// The write-intent bitmap covers all changes.
    UNTOUCHED,
    /// The files have another identity or another time, so the agent compares the whole disk.
    CHANGED,
    /// Like [#CHANGED], and the disk is known to have data that the agent has not written.
    OTHER_DATA
}
