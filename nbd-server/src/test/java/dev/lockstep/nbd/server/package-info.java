/// Tests of the NBD server with conforming clients, misbehaving clients and third-party clients.
@NullMarked
package dev.lockstep.nbd.server;

import org.jspecify.annotations.NullMarked;
