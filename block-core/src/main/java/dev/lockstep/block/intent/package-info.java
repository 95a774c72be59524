/// The write-intent bitmap of the pair and the agent, which durably records where a disk may differ from its replica.
///
/// [WriteIntentFile] is the file and its format. [WriteIntentBitmap] decides how much to mark and handles failures.
/// [ReservationPolicy] chooses the [Reservations] that spare scattered writes their syncs.
@NullMarked
package dev.lockstep.block.intent;

import org.jspecify.annotations.NullMarked;
