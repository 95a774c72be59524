/// The service that each host of a named quorum runs.
///
/// One host opens the quorum. The others export their images to it, and forward their clients' requests and monitor
/// commands. The hosts agree on that server and on the children through a [dev.lockstep.cli.quorum.host.Layout]. The
/// quorum's own state still decides which child has which data.
@NullMarked
package dev.lockstep.cli.quorum.host;

import org.jspecify.annotations.NullMarked;
