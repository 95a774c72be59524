/// Tests of the transmission phase without a socket.
@NullMarked
package dev.lockstep.nbd.server.transmission;

import org.jspecify.annotations.NullMarked;
