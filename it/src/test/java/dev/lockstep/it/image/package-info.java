/// Tests of the image formats, the filters and the image tools, most of them beside QEMU's.
@NullMarked
package dev.lockstep.it.image;

import org.jspecify.annotations.NullMarked;
