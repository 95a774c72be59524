/// `lockstep copy`: copies between servers, files and pipes, with nbdcopy's options.
@NullMarked
package dev.lockstep.cli.copy;

import org.jspecify.annotations.NullMarked;
