/// The storage daemon: a block graph that is controlled through QEMU's QMP commands.
///
/// [Daemon] owns the state and registers the commands. [Monitors] and [ServerDescription] implement
/// its options for monitors and the NBD server. The subpackages are internal. Each depends only on
/// those in earlier rows:
///
/// | package | contents |
/// |---|---|
/// | `command` | the declaration of commands, and transactions |
/// | `lookup` | devices, exports, and the resolution of names |
/// | `bitmap`, `job` | dirty bitmaps; the job table |
/// | `node`, `export` | opening, reopening and querying nodes; NBD exports |
/// | `blockjob`, `snapshot` | the commands that start jobs; snapshots |
/// | `device`, `statistics`, `object` | devices and media; statistics and I/O limits; objects |
///
/// A command is declared once, as a [dev.lockstep.control.command.Command] with a record of typed
/// arguments. Request validation, `query-qmp-schema`, the completion of `lockstep ctl` and
/// `docs/qmp.md` are derived from it.
///
/// Commands of different clients run concurrently. [dev.lockstep.block.graph.Change] orders their
/// changes to the graph, and each of the daemon's own tables is thread-safe.
@NullMarked
package dev.lockstep.control;

import org.jspecify.annotations.NullMarked;
