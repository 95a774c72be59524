/// Tests of devices that are backed by a native client library.
@NullMarked
package dev.lockstep.block.clientlib;

import org.jspecify.annotations.NullMarked;
