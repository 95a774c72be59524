package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;
import picocli.CommandLine;
import picocli.CommandLine.Model.OptionSpec;

/// Checks that every subcommand and option of the previous release still exists. Additions pass.
class ReleasedFlagsTest {
    @Test
    void released_commands_and_options_exist() throws IOException {
        Set<String> current = new TreeSet<>();
        collect("lockstep", Main.commandLine(), current);
        // The list for the next release.
        Files.write(Path.of("target/flags.txt"), current);
        List<String> missing = Files.readAllLines(Path.of("../it/api/a8e9fea5-flags.txt")).stream()
                .filter(flag -> !current.contains(flag))
                .toList();
        assertEquals(List.of(), missing);
    }

    private static void collect(String path, CommandLine command, Set<String> flags) {
        flags.add(path);
        for (OptionSpec option : command.getCommandSpec().options()) {
            for (String name : option.names()) {
                flags.add(path + " " + name + (option.arity().max() > 0 ? " VALUE" : ""));
                if (option.arity().min() == 0) {
                    flags.add(path + " " + name);
                }
            }
        }
        command.getSubcommands().forEach((name, subcommand) -> collect(path + " " + name, subcommand, flags));
    }
}
