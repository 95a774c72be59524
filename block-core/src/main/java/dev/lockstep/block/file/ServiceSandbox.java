package dev.lockstep.block.file;

import java.io.File;

/// The remedies for the errors that the sandbox of a systemd unit causes.
public final class ServiceSandbox {
    private ServiceSandbox() {}

    /// Adds a remedy to the system's error message for a file, if this process is a service whose sandbox can cause it.
    public static String explain(String file, String error) {
        // Unlike INVOCATION_ID, this does not match the programs of a terminal that systemd has started.
        boolean isService = String.valueOf(ProcessHandle.current().pid()).equals(System.getenv("SYSTEMD_EXEC_PID"));
        return isService ? error + remedy(new File(file).getAbsolutePath(), error) : error;
    }

    static String remedy(String file, String error) {
        if (error.endsWith(Errno.text(Errno.EROFS.result()))) {
            return " (a service with ProtectSystem= needs the directory in ReadWritePaths=; add it with"
                    + " `systemctl edit`, and restart the service)";
        } else if (error.endsWith(Errno.text(Errno.EACCES.result())) && file.matches("/(home|root|run/user)/.*")) {
            return " (a service with ProtectHome= cannot use this directory; choose another)";
        } else if (error.endsWith(Errno.text(Errno.ENOENT.result())) && file.matches("(/var)?/tmp/.*")) {
            return " (a service with PrivateTmp= cannot use the host's temporary directories; choose another)";
        }
        return "";
    }
}
