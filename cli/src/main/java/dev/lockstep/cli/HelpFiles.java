package dev.lockstep.cli;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import picocli.CommandLine;

/// Writes the help of every command to a file, from which `./package` makes a man page. A file has the name of its
/// page, such as `lockstep-colo-node`, and begins with an additional line that has the command.
final class HelpFiles {
    private HelpFiles() {}

    /// Writes the files into the directory that the argument names.
    public static void main(String[] arguments) throws IOException {
        write(Main.commandLine(), Path.of(arguments[0]));
    }

    private static void write(CommandLine command, Path directory) throws IOException {
        String name = command.getCommandSpec().qualifiedName();
        Files.writeString(directory.resolve(name.replace(' ', '-')), name + "\n" + command.getUsageMessage());
        for (CommandLine subcommand : command.getHelp().subcommands().values().stream()
                .map(help -> help.commandSpec().commandLine())
                .toList()) {
            write(subcommand, directory);
        }
    }
}
