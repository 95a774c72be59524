/// Tests of the NBD server and client with other implementations and with the kernel.
@NullMarked
package dev.lockstep.it.nbd;

import org.jspecify.annotations.NullMarked;
