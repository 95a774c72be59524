/// `lockstep demo`: runs a pair in child processes through a crash and a failover.
@NullMarked
package dev.lockstep.cli.demo;

import org.jspecify.annotations.NullMarked;
