package dev.lockstep.cli.demo;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.nbd.Deadline;
import java.io.BufferedReader;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.SocketException;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.Channels;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// A guest of one boot sector that counts, writes and checks its disk. It needs no kernel and boots at once.
///
/// About 18 times a second it compares sectors 1 to 16 with a table in its memory, counts, and writes the
/// count and a random stamp to one of them. It then prints the count on the serial console as four
/// hexadecimal digits, followed by a space, or by `!` if disk and memory differed. The input `q` powers it off.
public final class CountingGuest {
    /// The number of sectors that the guest writes in turn.
    private static final int SLOTS = 16;

    private static final int DISK_BYTES = 1 << 20;
    private static final int COUNT_MASK = 0xffff;

    /// Machine code and its 16-bit assembly source. The table is at 0x600 and the count at 0x640.
    private static final String CODE = """
            31c0 8ed8 8ec0 8ed0   ;        xor ax,ax; mov ds,ax; mov es,ax; mov ss,ax
            bc007c fc             ;        mov sp,0x7c00; cld
            bf0006 b94000 f3ab    ;        mov di,0x600; mov cx,0x40; rep stosw
            b442 be997c b280 cd13 ; step:  mov ah,0x42; mov si,read; mov dl,0x80; int 0x13
            be0006 bf0080 bd200a  ;        mov si,0x600; mov di,0x8000; mov bp,0x0a20
            66a7 7403 bd210a      ; check: cmpsd; je same; mov bp,0x0a21
            81c7fc01              ; same:  add di,508
            81fe4006 72ef         ;        cmp si,0x640; jb check
            ff064006 8b1e4006     ;        inc word [0x640]; mov bx,[0x640]
            0f31 66c1e010 89d8    ;        rdtsc; shl eax,16; mov ax,bx
            66a300a0              ;        mov [0xa000],eax
            83e30f 8d4f01         ;        and bx,15; lea cx,[bx+1]
            890eb17c              ;        mov [write+8],cx
            c1e302 6689870006     ;        shl bx,2; mov [bx+0x600],eax
            b80043 bea97c         ;        mov ax,0x4300; mov si,write
            b280 cd13             ;        mov dl,0x80; int 0x13
            8b1e4006 b90400       ;        mov bx,[0x640]; mov cx,4
            baf803                ;        mov dx,0x3f8
            c1c304 88d8 240f      ; digit: rol bx,4; mov al,bl; and al,15
            3c0a 1c69 2f          ;        cmp al,10; sbb al,0x69; das
            ee e2f1               ;        out dx,al; loop digit
            89e8 ee 88e0 ee       ;        mov ax,bp; out dx,al; mov al,ah; out dx,al
            ec 3c71 7509          ;        in al,dx; cmp al,'q'; jne sleep
            ba0406 b80020 ef ebfe ;        mov dx,0x604; mov ax,0x2000; out dx,ax; jmp $
            fb f4 e97bff          ; sleep: sti; hlt; jmp step
            1000 1000 00800000 0100000000000000 ; read:  16 sectors from sector 1 to 0x8000
            1000 0100 00a00000 0000000000000000 ; write: 1 sector from 0xa000
            """;

    private static final Pattern LINE = Pattern.compile("([0-9A-F]{4})([ !])");

    private CountingGuest() {}

    /// Returns QEMU's arguments for the guest, without its disk.
    public static List<String> machine() {
        return List.of("-accel", "tcg", "-m", "32", "-nodefaults");
    }

    /// Creates a raw disk that boots the guest.
    public static void writeDisk(Path file) throws IOException {
        byte[] code = HexFormat.of().parseHex(CODE.replaceAll(";.*|\\s", ""));
        ByteBuffer disk = ByteBuffer.allocate(DISK_BYTES).put(code).putShort(SECTOR_BYTES - 2, (short) 0x55aa);
        Files.write(file, disk.array());
    }

    /// Checks that a raw disk holds the 16 counts up to the last one that the guest printed.
    public static void checkDisk(Path file, int lastCount) throws IOException {
        ByteBuffer disk = ByteBuffer.wrap(Files.readAllBytes(file)).order(ByteOrder.LITTLE_ENDIAN);
        for (int count = Math.max(1, lastCount - SLOTS + 1); count <= lastCount; count++) {
            int found = disk.getInt((1 + count % SLOTS) * SECTOR_BYTES) & COUNT_MASK;
            if (found != count) {
                throw new IOException("%s has the count %d where the guest wrote %d".formatted(file, found, count));
            }
        }
    }

    /// A connection to the guest's serial console. Not thread-safe.
    public static final class Console implements AutoCloseable {
        private static final Duration TIMEOUT = Duration.ofMinutes(1);

        private final SocketChannel socket;
        private final BufferedReader lines;

        public Console(Path path) throws IOException {
            socket = SocketChannel.open(UnixDomainSocketAddress.of(path));
            lines = new BufferedReader(
                    new InputStreamReader(Channels.newInputStream(socket), StandardCharsets.US_ASCII));
        }

        /// Returns the next count.
        ///
        /// @throws EOFException if QEMU has ended
        /// @throws IOException if the guest has found that its disk does not match its memory
        public int next() throws IOException {
            try (Deadline _ = Deadline.closing(TIMEOUT, socket)) {
                for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                    Matcher step = LINE.matcher(line);
                    if (step.matches() && step.group(2).equals("!")) {
                        throw new IOException("the guest's disk does not match its memory");
                    }
                    if (step.matches()) {
                        return Integer.parseInt(step.group(1), 16);
                    }
                }
                throw new EOFException("the guest's QEMU has ended");
            } catch (ClosedChannelException e) {
                throw new IOException("the guest has printed nothing for one minute", e);
            }
        }

        /// Reads until QEMU has ended, and returns the last count; `otherwise` if there was none.
        public int last(int otherwise) throws IOException {
            int count = otherwise;
            try {
                while (true) {
                    count = next();
                }
            } catch (EOFException | SocketException _) {
                return count;
            }
        }

        /// Powers the guest off, and returns its last count.
        public int powerOff() throws IOException {
            int count = next();
            socket.write(StandardCharsets.US_ASCII.encode("q"));
            return last(count);
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }
    }
}
