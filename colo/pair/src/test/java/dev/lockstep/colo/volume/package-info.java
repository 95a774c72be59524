/// Tests of the volume, with real nodes, sockets and files.
@NullMarked
package dev.lockstep.colo.volume;

import org.jspecify.annotations.NullMarked;
