package dev.lockstep.cli.common;

import dev.lockstep.colo.Release;
import dev.lockstep.image.Drivers;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;

/// What the program was called as: its own name, or through a link the name of one of QEMU's
/// programs. Then it stands in that program's place, and scripts find there what they look for.
///
/// This class is all that differs. Everything else is written for our own names: `qemu-img` is
/// `lockstep img`, and what that says is translated here.
///
/// @param name without the folder
public record CalledAs(String name) {
    /// As the launcher has passed it on.
    public static final CalledAs PROCESS = new CalledAs(System.getProperty("lockstep.name", "lockstep"));

    private static final String QEMU = "qemu-";

    /// The release of QEMU whose options and output ours are. Programs choose by it what they ask.
    private static final String QEMU_RELEASE = "7.2.0";

    private static final String COMMAND = "lockstep (nbd|img|io|storage-daemon)\\b";
    private static final Pattern SPEAKER = Pattern.compile("^" + COMMAND + "( [a-z]+)?: ");
    private static final Pattern MENTION = Pattern.compile("\\b" + COMMAND);

    /// The program, and the option of the storage daemon that a line is about.
    private static final String ABOUT = "^(qemu-[a-z-]+: (?:--.+?: )?)";

    private static final Pattern NOT_OPEN = Pattern.compile(ABOUT + "cannot open (.+?)(?: for writing)?: ");
    private static final Pattern LOCKED = Pattern.compile(ABOUT + "(Failed to get .+? lock) on (.+?): .*");

    private boolean isTheirs() {
        return name.startsWith(QEMU);
    }

    /// The command that the name stands for, with the arguments that were typed.
    public String[] commandLine(String... typed) {
        return isTheirs()
                ? Stream.concat(Stream.of(name.substring(QEMU.length())), Stream.of(typed))
                        .toArray(String[]::new)
                : typed;
    }

    /// Whether a server ends with its terminal even under `nohup`.
    public boolean endsDespiteNohup() {
        return isTheirs();
    }

    /// Whether a server prints a line once it is ready.
    public boolean announces() {
        return !isTheirs();
    }

    /// What `--version` prints.
    public String[] version() {
        String java = "Java " + Runtime.version() + ", " + System.getProperty("java.vm.name");
        if (!isTheirs()) {
            return new String[] {"lockstep " + Release.VERSION, java};
        }
        String word = name.equals("qemu-nbd") ? "" : "version ";
        return new String[] {"%s %s%s (Lockstep %s)".formatted(name, word, QEMU_RELEASE, Release.VERSION), java};
    }

    /// What `--help` prints. Programs find out with it what they may ask for: whether qemu-img has
    /// an option, and which formats.
    public String help(CommandLine command) {
        String usage = command.getUsageMessage();
        if (!isTheirs()) {
            return usage;
        }
        StringBuilder help = new StringBuilder();
        if (!command.getSubcommands().isEmpty()) {
            help.append(version()[0]).append('\n');
        }
        help.append(usage);
        if (!command.getSubcommands().isEmpty()) {
            help.append("\nCommand syntax:\n");
            for (CommandLine each : command.getSubcommands().values()) {
                help.append("  ").append(each.getHelp().synopsis(2));
            }
            help.append("\nSupported formats: ")
                    .append(String.join(" ", new TreeSet<>(Drivers.all().drivers())))
                    .append('\n');
        }
        return MENTION.matcher(help).replaceAll(QEMU + "$1");
    }

    /// A line on standard error in the words of whoever is expected to say it.
    String said(String line) {
        if (!isTheirs()) {
            return line;
        }
        String begun = SPEAKER.matcher(line).replaceFirst(QEMU + "$1: ");
        String opened = NOT_OPEN.matcher(begun).replaceFirst("$1Could not open '$2': ");
        String locked = LOCKED.matcher(opened)
                .replaceFirst("$1Could not open '$3': $2\n" + "Is another process using the image [$3]?");
        return MENTION.matcher(locked).replaceAll(QEMU + "$1");
    }

    /// Has every line on standard error said so.
    public void speak() {
        if (isTheirs()) {
            System.setErr(new Translated(this));
        }
    }

    private static final class Translated extends PrintStream {
        private final CalledAs speaker;

        Translated(CalledAs speaker) {
            super(new FileOutputStream(FileDescriptor.err), true, StandardCharsets.UTF_8);
            this.speaker = speaker;
        }

        @Override
        public void println(@Nullable String line) {
            super.println(speaker.said(String.valueOf(line)));
        }
    }
}
