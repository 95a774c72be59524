/// `lockstep vm`: the commands for a fault-tolerant virtual machine.
@NullMarked
package dev.lockstep.cli.vm;

import org.jspecify.annotations.NullMarked;
