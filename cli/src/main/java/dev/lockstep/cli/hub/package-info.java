/// `lockstep hub` and `lockstep agent`: the two ends of continuous protection.
@NullMarked
package dev.lockstep.cli.hub;

import org.jspecify.annotations.NullMarked;
