package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// `DiskServiceIT` has these errors under systemd.
class ServiceSandboxTest {
    @ParameterizedTest
    @CsvSource({
        "/srv/a.raw, Read-only file system, ProtectSystem",
        "/home/ann/a.raw, Permission denied, ProtectHome",
        "/var/tmp/a.raw, No such file or directory, PrivateTmp",
        "/homes/a.raw, Permission denied, ''",
        "/tmp/a.raw, Permission denied, ''",
        "/srv/tmp/a.raw, No such file or directory, ''"
    })
    void a_remedy_names_only_a_setting_that_can_cause_the_error(String file, String error, String setting) {
        assertEquals(setting, ServiceSandbox.remedy(file, error).replaceAll(".*? with (\\w+)=.*", "$1"));
    }

    @ParameterizedTest
    @CsvSource({"/srv/a.raw, Read-only file system", "/tmp/a.raw, No such file or directory"})
    void a_program_that_is_not_a_service_adds_no_remedy(String file, String error) {
        assertEquals(error, ServiceSandbox.explain(file, error));
    }
}
