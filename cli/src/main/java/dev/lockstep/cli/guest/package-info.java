/// `lockstep guest`: the commands for the highly available guests of a cluster.
@NullMarked
package dev.lockstep.cli.guest;

import org.jspecify.annotations.NullMarked;
