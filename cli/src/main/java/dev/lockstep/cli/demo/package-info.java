/// `lockstep demo`: a pair, a crash and a failover, in processes of this program.
@NullMarked
package dev.lockstep.cli.demo;

import org.jspecify.annotations.NullMarked;
