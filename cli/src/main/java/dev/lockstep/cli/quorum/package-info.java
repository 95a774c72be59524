/// `lockstep quorum`, which inspects and repairs a quorum, whether a server is using it or not.
@NullMarked
package dev.lockstep.cli.quorum;

import org.jspecify.annotations.NullMarked;
