/// Tests of the NBD client against real servers (qemu-nbd, nbdkit) and against crashing, stalled and hostile
/// servers.
@NullMarked
package dev.lockstep.nbd.client;

import org.jspecify.annotations.NullMarked;
