/// Tests of fault-tolerant virtual machines.
@NullMarked
package dev.lockstep.it.vm;

import org.jspecify.annotations.NullMarked;
