/// `lockstep hub` and `lockstep agent`, the commands for continuous data protection.
@NullMarked
package dev.lockstep.cli.hub;

import org.jspecify.annotations.NullMarked;
