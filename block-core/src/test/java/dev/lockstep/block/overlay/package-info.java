/// Tests of buffer overlays, durable overlays and the before-image log.
@NullMarked
package dev.lockstep.block.overlay;

import org.jspecify.annotations.NullMarked;
