package dev.lockstep.cli.common;

import dev.lockstep.block.QemuLink;
import dev.lockstep.image.Drivers;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import picocli.CommandLine;

/// The name under which the program was invoked: `lockstep`, or through a symbolic link the name of
/// a QEMU tool. Under a QEMU name, it imitates the output that scripts expect from that tool.
///
/// All differences are in this class. Other code uses Lockstep's names (`qemu-img` is `lockstep
/// img`), and its messages are translated here.
///
/// @param name the file name, without the directory
public record CalledAs(String name) {
    /// The name of this process, as the launcher passed it.
    public static final CalledAs PROCESS = new CalledAs(QemuLink.programName());

    private static final String QEMU = "qemu-";

    /// The QEMU version whose options and output are imitated. Programs select features by it.
    private static final QmpServer.Version QEMU_RELEASE = new QmpServer.Version(7, 2, 0);

    private static final String COMMAND = "lockstep (nbd|img|io|storage-daemon)\\b";
    private static final Pattern MESSAGE_PREFIX = Pattern.compile("^" + COMMAND + "( [a-z]+)?: ");
    private static final Pattern MENTION = Pattern.compile("\\b" + COMMAND);

    /// Matches the program name and the storage daemon option that a message refers to.
    private static final String CONTEXT = "^(qemu-[a-z-]+: (?:--.+?: )?)";

    private static final Pattern NOT_OPEN = Pattern.compile(CONTEXT + "cannot open (.+?)(?: for writing)?: ");
    private static final Pattern LOCKED = Pattern.compile(CONTEXT + "(Failed to get .+? lock) on (.+?): .*");

    private boolean isQemuName() {
        return name.startsWith(QEMU);
    }

    /// Returns the arguments, preceded by the command that the program name implies.
    public String[] commandLine(String... typed) {
        return isQemuName()
                ? Stream.concat(Stream.of(name.substring(QEMU.length())), Stream.of(typed))
                        .toArray(String[]::new)
                : typed;
    }

    /// Returns whether SIGHUP stops a server even under `nohup`.
    public boolean endsDespiteNohup() {
        return isQemuName();
    }

    /// Returns whether a server records the switches of its disks. Programs that run QEMU's tools do that themselves.
    public boolean recordsSwitches() {
        return !isQemuName();
    }

    /// Returns whether a server's sockets admit every user if the umask does.
    public boolean keepsUmask() {
        return isQemuName();
    }

    /// Returns whether a server may outlast the broken connection of its last client. Scripts wait for qemu-nbd's exit.
    public boolean awaitsReconnect() {
        return !isQemuName();
    }

    /// Returns whether a server prints a `ready:` line.
    public boolean announces() {
        return !isQemuName();
    }

    /// Returns whether a server in the background keeps logging without `-v`.
    public boolean logsInBackground() {
        return !isQemuName();
    }

    /// Returns whether a server logs rejected clients and unprotected exports without `-v`. QEMU's tests compare the
    /// output of servers that reject clients.
    boolean logsAdmission() {
        return !isQemuName();
    }

    /// Returns whether `--help` has headings and names a guide. Programs parse that of QEMU's tools.
    public boolean groupsHelp() {
        return !isQemuName();
    }

    /// Returns the output of `--version`.
    public String[] version() {
        String java = "Java " + Runtime.version() + ", " + System.getProperty("java.vm.name");
        if (!isQemuName()) {
            return new String[] {"lockstep " + BuildVersion.VERSION, java};
        }
        String word = name.equals("qemu-nbd") ? "" : "version ";
        return new String[] {
            "%s %s%d.%d.%d (Lockstep %s)"
                    .formatted(
                            name,
                            word,
                            QEMU_RELEASE.major(),
                            QEMU_RELEASE.minor(),
                            QEMU_RELEASE.micro(),
                            BuildVersion.VERSION),
            java
        };
    }

    /// The version that the monitor reports. It matches `--version`, since clients choose features
    /// by it.
    public QmpServer.Version qmpVersion() {
        return isQemuName() ? QEMU_RELEASE : BuildVersion.qmpVersion();
    }

    /// Returns the output of `--help`. Programs parse it to find the options and formats that
    /// qemu-img supports.
    public String help(CommandLine command) {
        String usage =
                command.getUsageMessage().replaceFirst(command.getCommandSpec().qualifiedName(), Failure.name(command));
        if (!isQemuName()) {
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

    /// Translates a line of standard error to the wording of the imitated tool.
    String translate(String line) {
        if (!isQemuName()) {
            return line;
        }
        String begun = MESSAGE_PREFIX.matcher(line).replaceFirst(QEMU + "$1: ");
        String opened = NOT_OPEN.matcher(begun).replaceFirst("$1Could not open '$2': ");
        String locked = LOCKED.matcher(opened)
                .replaceFirst("$1Could not open '$3': $2\n" + "Is another process using the image [$3]?");
        return MENTION.matcher(locked).replaceAll(QEMU + "$1");
    }

    /// Installs [StandardError], which also translates the messages if the program runs under a QEMU name.
    public void installTranslation() {
        System.setErr(new StandardError(new FileOutputStream(FileDescriptor.err)));
        if (isQemuName()) {
            nameProcess();
        }
    }

    /// Sets the name that `ps` and `pidof` show. The launcher sets `argv[0]`.
    private void nameProcess() {
        try (FileOutputStream comm = new FileOutputStream("/proc/self/comm")) {
            comm.write(name.getBytes(StandardCharsets.UTF_8));
        } catch (IOException _) {
            // The process keeps the name "java".
        }
    }
}
