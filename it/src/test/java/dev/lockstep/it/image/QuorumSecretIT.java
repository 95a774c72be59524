package dev.lockstep.it.image;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Tool;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

@Slow
class QuorumSecretIT {
    private static final String SECRET = "--object=secret,id=key,data=password";

    @TempDir
    private Path directory;

    private String[] words(String command) {
        return command.replace("@", directory + "/").split(" ", -1);
    }

    @Test
    void the_monitor_of_the_nbd_server_encrypts_a_new_child_with_the_secret_of_the_command_line() throws Exception {
        Tool.succeed(words("img create " + SECRET + " -f luks -o key-secret=key,iter-time=10 @a 1M"));
        Files.copy(directory.resolve("a"), directory.resolve("b"));
        String child = ",children.%1$d.driver=luks,children.%1$d.key-secret=key,children.%1$d.file.filename=@%2$s";
        String quorum = "driver=quorum,io-timeout=60" + child.formatted(0, "a") + child.formatted(1, "b");
        Process server = Lockstep.launch(
                directory.resolve("log"),
                words("nbd -t -k @nbd --monitor unix:@qmp " + SECRET + " --image-opts " + quorum));
        try {
            await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("qmp")));
            Tool.succeed(words("quorum replace --monitor unix:@qmp @b @c"));
        } finally {
            server.destroy();
            server.waitFor();
        }

        String image = " driver=luks,key-secret=key,file.filename=@";
        Tool.succeed(words("img compare " + SECRET + " --image-opts" + image + "a" + image + "c"));
    }
}
