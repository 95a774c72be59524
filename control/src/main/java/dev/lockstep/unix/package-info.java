/// File descriptors, and Unix sockets that pass them, which the JDK's sockets cannot.
@NullMarked
package dev.lockstep.unix;

import org.jspecify.annotations.NullMarked;
