package dev.lockstep.cli.img;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;
import picocli.CommandLine.Command;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.ParameterException;
import picocli.CommandLine.Spec;

/// `lockstep img`.
@Command(
        name = "img",
        description = {
            "Create, inspect, check, convert and compare disk images, with qemu-img's options, output and"
                    + " exit statuses.",
            "",
            "FILE is a path, an NBD URI or json:{...}. SIZE is a number of bytes, optionally with k, M, G"
                    + " or T. If no format is given, it is detected."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img create -f qcow2 disk.qcow2 20G",
            "  lockstep img create -f qcow2 -b base.qcow2 -F qcow2 overlay.qcow2",
            "  lockstep img convert -p -O qcow2 disk.raw disk.qcow2",
            "  lockstep img check -r leaks disk.qcow2"
        })
public final class ImgCommand implements Callable<Integer> {
    /// In the order of the help.
    private static final List<String> COMMANDS = List.of(
            "create",
            "info",
            "check",
            "convert",
            "dd",
            "measure",
            "bench",
            "map",
            "compare",
            "commit",
            "rebase",
            "resize",
            "snapshot",
            "bitmap",
            "amend",
            "accept",
            "release");

    @Option(
            names = {"-T", "--trace"},
            paramLabel = "WHAT",
            description = "Accepted for compatibility and ignored; use -v for more logging.")
    @SuppressWarnings("UnusedVariable")
    private @Nullable String trace;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    /// Builds the command. Building subcommands is slow, so if `name` is one of them, only that one is
    /// added.
    public static CommandLine commandLine(String name) {
        CommandLine commandLine = new CommandLine(new ImgCommand());
        (COMMANDS.contains(name) ? List.of(name) : COMMANDS)
                .forEach(each -> commandLine.addSubcommand(each, command(each)));
        return commandLine;
    }

    /// Returns the arguments with a negative SIZE such as -4M protected from option parsing. As in
    /// qemu-img, it must be the last argument.
    public static String[] separated(String... arguments) {
        int last = arguments.length - 1;
        if (last < 2
                || !List.of(arguments).subList(0, 2).equals(List.of("img", "resize"))
                || !arguments[last].matches("-[0-9].*")
                || List.of(arguments).contains("--")) {
            return arguments;
        }
        List<String> separated = new ArrayList<>(List.of(arguments));
        separated.add(last, "--");
        return separated.toArray(String[]::new);
    }

    private static Object command(String name) {
        return switch (name) {
            case "create" -> new CreateCommand();
            case "info" -> new ImageInfoCommand();
            case "check" -> new CheckCommand();
            case "convert" -> new ConvertCommand();
            case "dd" -> new DdCommand();
            case "measure" -> new MeasureCommand();
            case "bench" -> new BenchCommand();
            case "map" -> new MapCommand();
            case "compare" -> new CompareCommand();
            case "commit" -> new CommitCommand();
            case "rebase" -> new RebaseCommand();
            case "resize" -> new ResizeCommand();
            case "snapshot" -> new SnapshotCommand();
            case "bitmap" -> new BitmapCommand();
            case "amend" -> new AmendCommand();
            case "accept" -> new AcceptCommand();
            case "release" -> new ReleaseCommand();
            default -> throw new IllegalArgumentException(name);
        };
    }

    @Override
    public Integer call() {
        throw new ParameterException(spec.commandLine(), "a subcommand is required");
    }
}
