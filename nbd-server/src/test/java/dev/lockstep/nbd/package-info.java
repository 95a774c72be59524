/// Tests of the NBD wire protocol without sockets: names, addresses, messages and negotiation.
@NullMarked
package dev.lockstep.nbd;

import org.jspecify.annotations.NullMarked;
