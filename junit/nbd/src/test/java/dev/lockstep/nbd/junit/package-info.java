/// Tests of the JUnit extension through its public API, and of the examples in the Javadoc.
@NullMarked
package dev.lockstep.nbd.junit;

import org.jspecify.annotations.NullMarked;
