package dev.lockstep.cli;

import dev.lockstep.cli.common.CalledAs;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import picocli.CommandLine;
import picocli.CommandLine.Command;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Parameters;
import picocli.CommandLine.Spec;
import picocli.CommandLine.UnmatchedArgumentException;

/// `lockstep help`.
@Command(
        name = "help",
        description = "Show the help of a command.",
        footer = {"", "Example:", "  lockstep help colo failover"})
final class HelpCommand implements Callable<Integer> {
    @Parameters(paramLabel = "COMMAND", description = "The command, and its subcommand if it has any.")
    private List<String> words = new ArrayList<>();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() {
        CommandLine command = spec.root().commandLine();
        for (String word : words) {
            CommandLine next = command.getSubcommands().get(word);
            if (next == null) {
                throw new UnmatchedArgumentException(command, List.of(word));
            }
            command = next;
        }
        System.out.print(CalledAs.PROCESS.help(command));
        return 0;
    }
}
