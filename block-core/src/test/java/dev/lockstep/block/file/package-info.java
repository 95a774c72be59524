/// Tests of the file device with real files, loop devices, full disks and QEMU's image locks.
@NullMarked
package dev.lockstep.block.file;

import org.jspecify.annotations.NullMarked;
