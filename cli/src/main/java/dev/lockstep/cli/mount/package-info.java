/// `lockstep mount`, `unmount`, `map` and `unmap`, which are also subcommands of `volume`, `quorum` and `colo`.
@NullMarked
package dev.lockstep.cli.mount;

import org.jspecify.annotations.NullMarked;
