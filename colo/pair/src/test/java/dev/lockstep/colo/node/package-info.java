/// Tests of a pair's runtime, with real sockets and files.
@NullMarked
package dev.lockstep.colo.node;

import org.jspecify.annotations.NullMarked;
