/// `lockstep colo`: runs the nodes of a pair, and controls them through their monitors.
@NullMarked
package dev.lockstep.cli.colo;

import org.jspecify.annotations.NullMarked;
