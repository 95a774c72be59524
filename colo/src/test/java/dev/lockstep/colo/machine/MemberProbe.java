package dev.lockstep.colo.machine;

/// Rare situations that the histories of members must reach for their coverage to be sufficient.
enum MemberProbe {
    ELECTED,
    SWITCHED_OVER,
    HANDED_OVER,
    PROMOTED_AT_START_OR_BY_COMMAND,
    FORCED_AFTER_THE_LOSS_OF_EVERY_COPY,
    PAIR_CONVERTED,
    MEMBER_ADDED,
    MEMBER_REMOVED,
    RESIZED,
    PARTIAL_RESYNC,
    HELD_REQUEST_SENT_TO_A_NEW_SESSION,
    LOST_WRITE_MARKED,
    RECORD_WRITTEN_AGAIN,
    BAD_SECTOR_REPAIRED,
    FORCED_AFTER_A_RESTORE
}
