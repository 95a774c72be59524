package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Pins the texts that state files contain, on an imitation of sysfs.
class DeviceIdentityTest {
    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            dm/uuid=LVM-abc                                        | device LVM-abc
            serial=two device/wwid=naa.5                           | device naa.5
            serial=                                                | ''
            start=2048 ../wwid=eui.1 uevent=PARTUUID=1a-01         | device eui.1 from sector 2048
            md/metadata_version=1.2 md/uuid=4f                     | device md 4f
            md/metadata_version=none md/uuid=4f                    | ''
            start=34 ../md/metadata_version=0.90 ../md/uuid=4f     | device md 4f from sector 34
            start=34 uevent=PARTUUID=1a-01                         | partition 1a-01
            ../../run/udev/data/b8:1=E:ID_PART_ENTRY_UUID=1a-01    | partition 1a-01
            start=34 uevent=PARTUUID=00000000-01                   | ''
            loop/backing_file=/in/another/namespace loop/offset=0  | ''
            """)
    void a_device_is_identified_by_its_attributes(String attributes, String expected, @TempDir Path root)
            throws IOException {
        Path device = Files.createDirectories(root.resolve("parent/device-1"));
        Files.createSymbolicLink(
                Files.createDirectories(root.resolve("sys/dev/block")).resolve("8:1"), device);
        for (String attribute : attributes.split(" ", -1)) {
            String[] pair = attribute.split("=", 2);
            Path file = device.resolve(pair[0]).normalize();
            Files.createDirectories(file.getParent());
            Files.writeString(file, pair[1] + "\n");
        }

        assertEquals(expected, new DeviceIdentity(root).line("8:1").orElse(""));
    }
}
