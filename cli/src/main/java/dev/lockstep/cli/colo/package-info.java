/// `lockstep colo`: runs the sides of a pair, and drives them through their monitors.
@NullMarked
package dev.lockstep.cli.colo;

import org.jspecify.annotations.NullMarked;
