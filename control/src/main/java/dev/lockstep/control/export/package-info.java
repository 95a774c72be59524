/// The commands for NBD exports.
@NullMarked
package dev.lockstep.control.export;

import org.jspecify.annotations.NullMarked;
