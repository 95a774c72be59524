package dev.lockstep.cluster.setup;

import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;

/// Finds the user as which this host's libvirt runs QEMU.
final class QemuUser {
    /// The user and group IDs of the security model `dac`, in libvirt's capabilities.
    private static final Pattern LABEL = Pattern.compile("<baselabel [^>]*>\\+([0-9]+):\\+[0-9]+</baselabel>");

    /// The defaults of Debian and Ubuntu, and of Red Hat and SUSE, which apply while libvirt does not respond.
    private static final List<String> DEFAULTS = List.of("libvirt-qemu", "qemu");

    /// Runs programs.
    interface Programs {
        /// Returns the output of a command.
        ///
        /// @throws IOException if the command fails
        String output(String... command) throws IOException, InterruptedException;
    }

    private QemuUser() {}

    /// Returns the user's name; empty if there is no such user, or if it is root, which needs no permission.
    static Optional<String> find(Programs programs) throws InterruptedException {
        List<String> candidates = attempt(programs, "timeout", "60", "virsh", "-c", "qemu:///system", "capabilities")
                .flatMap(it -> LABEL.matcher(it).results().findFirst())
                .map(it -> List.of(it.group(1)))
                .orElse(DEFAULTS);
        for (String candidate : candidates) {
            Optional<String> name = attempt(programs, "id", "-nu", candidate);
            if (name.isPresent()) {
                return name.filter(it -> !it.equals("root"));
            }
        }
        return Optional.empty();
    }

    private static Optional<String> attempt(Programs programs, String... command) throws InterruptedException {
        try {
            return Optional.of(programs.output(command).strip());
        } catch (IOException _) {
            return Optional.empty();
        }
    }
}
