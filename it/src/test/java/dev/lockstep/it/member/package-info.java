/// Tests of the arbiter, and of volumes whose members run without a cluster.
@NullMarked
package dev.lockstep.it.member;

import org.jspecify.annotations.NullMarked;
