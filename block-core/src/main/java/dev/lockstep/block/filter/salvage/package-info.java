/// Reads the recoverable data of a damaged disk.
///
/// When a read fails because of a media error or corrupt metadata, [SalvageDevice] retries it one 512-byte sector
/// at a time. Sectors that still fail are reported and read as zeroes. Errors from a disconnected or timed-out
/// device are passed on.
@NullMarked
package dev.lockstep.block.filter.salvage;

import org.jspecify.annotations.NullMarked;
