package dev.lockstep.it.administration;

import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Releases;
import java.nio.file.Files;
import java.nio.file.Path;

/// Copies of the builds that every user can run. The checkout and the cache of releases may be in root's home.
record Programs(Path directory) {
    /// Returns the launcher for an account, and copies its build on first use.
    Path launcher(Account account) {
        boolean isPrevious = account == Account.PREVIOUS_RELEASE;
        Path launcher = directory.resolve(isPrevious ? "previous" : "current").resolve("lockstep");
        if (!Files.exists(launcher)) {
            Path build = isPrevious ? Releases.launcher(Releases.PREVIOUS).getParent() : Lockstep.ROOT;
            Site.shell(directory, """
                    copy=$PWD/%s
                    mkdir "$copy"
                    cd '%s'
                    cp -a --parents cli/src/build cli/target/{lockstep.jar,lib,native,start} lockstep "$copy"
                    chmod -R a+rX "$copy/.."
                    """.formatted(isPrevious ? "previous" : "current", build));
        }
        return launcher;
    }
}
