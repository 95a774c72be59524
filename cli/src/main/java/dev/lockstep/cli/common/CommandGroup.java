package dev.lockstep.cli.common;

import java.util.concurrent.Callable;

/// A command that only has subcommands. It runs if the command line names none of them.
public abstract class CommandGroup implements Callable<Integer> {
    @Override
    public final Integer call() {
        throw new MissingCommand();
    }
}
