/// The state file, which stores a node's [dev.lockstep.colo.machine.DurableRecord].
///
/// A state file `P` consists of three files in one directory. `P` itself is the lock, and identifies
/// the disks ([DiskMarks]). `P.0` and `P.1` are two slots, written alternately. A slot is a short text
/// with a version, a sequence number and a checksum. The valid slot with the higher sequence number is
/// current.
///
/// A store overwrites the older slot in place and syncs it, so a crash leaves at least the previous
/// record. Only a missing slot is written to a temporary file and renamed. [StateFile] describes how a
/// damaged slot is handled.
@NullMarked
package dev.lockstep.colo.store;

import org.jspecify.annotations.NullMarked;
