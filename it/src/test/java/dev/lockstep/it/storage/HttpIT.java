package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Tests images on nginx, and runs the guide in `docs/http.md`.
@NeedsPeers
@Isolated
class HttpIT {
    private final int plainPort = Ports.free();
    private final int securePort = Ports.free();
    private final String http = "http://127.0.0.1:" + plainPort;
    private final String https = "https://localhost:" + securePort;

    @TempDir
    private Path directory;

    private Process nginx;

    @BeforeEach
    void publish() throws IOException {
        byte[] disk = new byte[8 << 20];
        Random random = new Random(Seeds.get());
        for (int at = 4096; at < disk.length; at++) {
            disk[at] = (byte) random.nextInt(16);
        }
        Files.write(Files.createDirectory(directory.resolve("www")).resolve("raw"), disk);
        shell("touch -d yesterday www/raw; echo 'user:{PLAIN}SECRET' >users");
        startNginx();
    }

    private void startNginx() {
        nginx = Peer.start(
                directory.resolve("nginx.log"),
                Debian13.RIGS + "/nginx",
                "" + directory,
                "" + plainPort,
                "" + securePort,
                expand("""
            location /whole/ { alias www/; max_ranges 0; }
            location /private/ { alias www/; auth_basic images; auth_basic_user_file users; }
            location /up { return 302 HTTPS/raw; }
            location /down { return 302 HTTP/raw; }"""));
        await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("nginx.pid")));
    }

    private void stopNginx() throws InterruptedException {
        nginx.destroy();
        nginx.waitFor();
    }

    @AfterEach
    void stop() throws Exception {
        stopNginx();
        kill("qemu.pid");
        kill("vm1.pid");
    }

    private void kill(String pidFile) throws IOException {
        Path file = directory.resolve(pidFile);
        if (Files.exists(file)) {
            var process = ProcessHandle.of(Long.parseLong(Files.readString(file).strip()));
            process.ifPresent(ProcessHandle::destroy);
            await().atMost(Lockstep.RUN_LIMIT)
                    .until(() -> process.flatMap(it -> it.info().command()).isEmpty());
            Files.deleteIfExists(file);
        }
    }

    private String expand(String text) {
        return text.replace("HTTPS/", https + "/").replace("HTTP/", http + "/");
    }

    private String shell(String script) {
        ProcessBuilder builder = new ProcessBuilder("bash", "-ec", expand(script)).directory(directory.toFile());
        builder.environment().put("PATH", Lockstep.ROOT + ":" + System.getenv("PATH"));
        builder.environment().put("SSL_CERT_FILE", directory + "/ca.pem");
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        builder.environment().put("no_proxy", "*");
        return Peer.run(builder, Lockstep.RUN_LIMIT.multipliedBy(2))
                .expectSuccess()
                .output();
    }

    private String succeed(String command) {
        return Tool.runIn(directory, expand(command).split(" ")).expectSuccess().output();
    }

    private String fails(String expected, String command) {
        Peer.Result result = Tool.runIn(directory, expand(command).split(" "));
        assertNotEquals(0, result.exit(), command);
        assertTrue(result.errors().contains(expected), result::toString);
        return result.errors();
    }

    @Test
    void a_guest_boots_from_a_compressed_template_while_it_is_pulled() throws Exception {
        shell("""
            gcc -c '%s/counting-guest.s' -o guest.o; objcopy -O binary -j .text guest.o guest; cat guest 1<>www/raw
            qemu-img convert -c -O qcow2 www/raw www/debian.qcow2""".formatted(Debian13.RIGS));
        Guide guide = Guide.read("http");
        String serve = guide.get("# Needs a web server").replace("https://images.example", https);
        shell(serve);
        shell("hash -p '%s' qemu-system-x86_64\n%s"
                .formatted(Debian13.program("qemu-system-x86_64"), guide.get("# Needs QEMU")));
        awaitGuestWrite();
        shell(guide.get("# Needs the server"));
        stopNginx();
        awaitGuestWrite();
        kill("qemu.pid");
        kill("vm1.pid");
        assertFalse(succeed("img info vm1.qcow2").contains("backing"));
        String[] counters = shell(
                        "qemu-img convert vm1.qcow2 result; cmp -i 1024 result www/raw; od -An -j512 -N12 -td4 result")
                .strip()
                .split(" +", -1);
        assertEquals("1", counters[0], "boots");
        assertNotEquals("0", counters[1], "writes");
        assertEquals("0", counters[2], "faults");
        shell(serve.substring(serve.indexOf("lockstep nbd")));
    }

    /// Waits until the guest has changed the overlay three times.
    private void awaitGuestWrite() {
        Set<String> seen = new HashSet<>();
        await().atMost(Lockstep.RUN_LIMIT).until(() -> seen.add(shell("cksum vm1.qcow2")) && seen.size() > 3);
    }

    @Test
    void the_tools_read_urls() {
        shell("qemu-img convert -c -O qcow2 www/raw www/qcow2; head -c 300001 www/raw >www/odd");
        assertTrue(succeed("img info HTTP/qcow2").contains("file format: qcow2"));
        succeed("img check HTTP/qcow2");
        succeed("img convert HTTP/qcow2 converted");
        succeed("img convert -O qcow2 -B HTTP/raw -F raw www/raw thin");
        succeed("img compare HTTP/odd www/odd");
        succeed("copy --verify HTTP/odd odd");
        shell("""
            lockstep nbd -r -k $PWD/s --run 'nbdcopy "$uri" served' HTTPS/qcow2
            cmp served www/raw; cmp converted www/raw; cmp odd www/odd""");
        succeed("img create -f qcow2 -b HTTP/odd -F raw top");
        succeed("img rebase --allow-url HTTP/odd -b HTTP/qcow2 -F qcow2 top");
        succeed("img compare --allow-url HTTP/ top www/odd");
        shell("qemu-img compare top www/odd");
        fails("read-only", "img commit --allow-url HTTP/ top");
        fails("read-only", "img create HTTP/raw 1M");
        fails("only be a source", "copy odd HTTP/odd");
        fails("ignores range requests", "img info HTTP/whole/raw");
    }

    @Test
    void certificates_and_host_names_are_checked() {
        String info = "img info --image-opts driver=https,url=";
        String otherName = https.replace("localhost", "127.0.0.1");
        succeed(info + "HTTPS/raw,cainfo=ca.pem");
        succeed(info + otherName + "/raw,sslverify=off");
        succeed("img info --image-opts driver=http,url=HTTP/up,cainfo=ca.pem");
        fails("is not accepted", info + "HTTPS/raw");
        fails("is not accepted", "img info HTTP/up");
        fails("is not accepted", info + otherName + "/raw,cainfo=ca.pem");
        fails("not encrypted", info + "HTTPS/down,cainfo=ca.pem");
        fails("cannot use the CA file", info + "HTTPS/raw,cainfo=users");
    }

    @Test
    void a_url_inside_an_image_fetches_nothing_without_permission() throws IOException {
        shell("""
            overlay() { qemu-img create -u -f qcow2 -F "$2" -b "$3" "$1" 8M; }
            overlay direct raw HTTP/raw
            overlay deep qcow2 direct
            overlay json raw 'json:{"file.driver":"http","file.url":"HTTP/raw"}'
            overlay nested raw 'json:{"driver":"raw","file":"blkdebug::HTTP/raw"}'
            overlay dots raw HTTP/other/%2e%2e/raw
            qemu-img create -f qcow2 -o data_file=d,data_file_raw=on data 8M
            qemu-img amend -o data_file=HTTP/raw data
            printf '%s\\n' '# Disk DescriptorFile' version=1 CID=1 parentCID=ffffffff 'createType="monolithicFlat"' \\
              'RW 16384 FLAT "HTTP/raw" 0' >vmdk""");
        List<String> images = List.of("direct", "deep", "json", "nested", "dots", "data", "vmdk");
        for (String image : images) {
            fails("--allow-url", "img convert " + image + " out");
            fails("--allow-url", "img map --allow-url HTTP/other --allow-url HTTP/ra --allow-url HTTPS/ " + image);
            Tool.runIn(directory, "img", "info", "--backing-chain", image);
            Tool.runIn(directory, "img", "check", image);
            Tool.runIn(directory, "img", "commit", image);
        }
        assertEquals("", Files.readString(directory.resolve("access.log")));
        images.stream()
                .filter(it -> !it.equals("dots"))
                .forEach(it -> succeed("img compare --allow-url HTTP/ www/raw " + it));
        shell("LOCKSTEP_ALLOW_URL='HTTPS/ HTTP/' lockstep img compare deep www/raw");
    }

    @Test
    void a_remote_image_refers_only_to_permitted_urls() {
        shell("""
            mkdir www/a
            qemu-img create -f qcow2 -F raw -b ../raw www/a/relative
            qemu-img create -f qcow2 -F raw -b $PWD/users www/local
            qemu-img create -f qcow2 -o data_file=d www/data 1M
            qemu-img convert -O vmdk -o subformat=monolithicFlat www/raw www/split.vmdk
            sed "s|split-flat|$PWD/www/&|" www/split.vmdk >www/local.vmdk""");
        for (String image : List.of("a/relative?s=a/b", "split.vmdk")) {
            fails("--allow-url", "img info --backing-chain HTTP/" + image);
            succeed("img compare --allow-url HTTP/ www/raw HTTP/" + image);
        }
        for (String image : List.of("local", "data", "local.vmdk")) {
            fails("only to URLs", "img convert --allow-url HTTP/ HTTP/" + image + " out");
        }
        fails("only to URLs", "img info --backing-chain HTTP/local");
        fails("only to URLs", "img info HTTP/local.vmdk");
    }

    @Test
    void an_overlay_refuses_a_changed_template_until_it_is_accepted() {
        String compare = "img compare --allow-url HTTP/ www/raw ";
        for (String format : List.of("qcow2", "qed", "overlay")) {
            succeed("img create -F raw -b HTTP/raw -f " + format + " " + format);
        }
        shell("qemu-img create -f qcow2 -F raw -b HTTP/raw opened; cp opened unopened; touch -d '-2 hours' unopened");
        succeed("img convert --allow-url HTTP/ opened converted");
        assertFalse(Files.exists(directory.resolve("opened.origin")));
        succeed("io --allow-url HTTP/ -c flush opened");
        succeed("img create -F raw -b HTTP/raw -f qcow2 written");
        succeed("io --allow-url HTTP/ -c flush written");
        shell("touch -d '-1 hour' www/raw; cp written copy; qemu-img amend -o compat=0.10 copy; qemu-img check copy");
        for (String image : List.of("qcow2", "qed", "overlay", "opened", "unopened", "copy")) {
            fails("has changed", compare + image);
            fails("has changed", "io --allow-url HTTP/ -c flush " + image);
            fails("img rebase -u", compare + image);
            succeed("img rebase -u -b HTTP/raw -F raw " + image);
            succeed(compare + image);
        }
        succeed("io --allow-url HTTP/ -c flush qcow2");
        shell("touch -r www/raw time; printf x 1<>www/raw; touch -r time www/raw");
        fails("has changed", compare + "qcow2");
        succeed("img create -f qcow2 -F raw -b HTTP/raw qcow2");
        succeed(compare + "qcow2");
    }

    @Test
    void the_daemon_outlasts_a_restart_of_nginx_and_shows_no_credentials() throws Exception {
        String url = http.replace("//", "//user:SECRET@") + "/private/raw?signature=SECRET";
        String ctl = "ctl --monitor unix:" + directory + "/qmp ";
        int metrics = Ports.free();
        StringBuilder shown = new StringBuilder(succeed("img create -f qcow2 -F raw -b " + url + " top"));
        for (String command : List.of("info --backing-chain", "info --backing-chain --output=json", "map")) {
            shown.append(succeed("img " + command + " --allow-url HTTP/ top"));
        }
        shell("qemu-img create -f qcow2 www/empty 1M");
        shown.append(succeed("img check --output=json " + url.replace("/raw", "/empty")));
        shown.append(fails("--allow-url", "img compare top top"));
        shown.append(fails("401", "img info " + url.replace("user", "other")));
        shell("""
            lockstep daemon -vv --chardev socket,id=m,server=on,wait=off,path=qmp --monitor chardev=m --pidfile vm1.pid \\
              --metrics 127.0.0.1:%d --allow-url HTTP/ --nbd-server addr.type=unix,addr.path=s &>log &""".formatted(metrics));
        await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("vm1.pid")));
        succeed(ctl + "blockdev-add driver=qcow2 node-name=top file.driver=file file.filename=" + directory + "/top");
        succeed(ctl + "blockdev-add driver=http node-name=web read-only=true reconnect-delay=0 cookie=a=SECRET url="
                + url);
        succeed(ctl + "block-export-add type=nbd id=top node-name=top");
        succeed(ctl + "block-export-add type=nbd id=web node-name=web");
        succeed(ctl + "blockdev-snapshot-sync node-name=web snapshot-node-name=new snapshot-file=" + directory
                + "/new");
        String compare = "img compare -f raw -F raw www/raw nbd+unix:///web?socket=" + directory + "/s";
        stopNginx();
        shown.append(fails("", compare));
        shown.append(fails("read-only", ctl + "block-commit job-id=commit device=top"));
        startNginx();
        succeed(compare);
        succeed(compare.replace("/web?", "/top?"));
        succeed(ctl
                + "blockdev-add driver=quorum node-name=votes read-only=true vote-threshold=1 children.0.driver=http children.0.url="
                + url);
        shown.append(succeed(ctl + "query-quorum"));
        shown.append(succeed(ctl + "query-named-block-nodes"));
        shown.append(shell("curl -sf http://127.0.0.1:" + metrics + "/metrics"));
        shown.append(succeed(ctl + "query-disks"));
        kill("vm1.pid");
        shown.append(shell("cat log top.origin"));
        assertFalse(shown.toString().contains("SECRET"), shown::toString);
        succeed("img compare --allow-url HTTP/ new www/raw");
        shell("qemu-img compare new www/raw");
    }
}
