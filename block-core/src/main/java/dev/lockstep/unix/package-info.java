/// File descriptors, and Unix sockets that pass them, which the JDK's sockets cannot; threads that wait for them.
@NullMarked
package dev.lockstep.unix;

import org.jspecify.annotations.NullMarked;
