/// The records that lead from an image that a disk has left to its current image. See `docs/design/switches.md`.
@NullMarked
package dev.lockstep.image.switches;

import org.jspecify.annotations.NullMarked;
