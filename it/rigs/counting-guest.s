# A guest that fits in a boot sector, boots in a fraction of a second, and idles. It keeps four 32-bit counters in the second sector
# of its disk: boots, writes (about five a second), faults and clean shutdowns. A fault is a failed request, or a write count that
# differs from the one that this instance wrote last: a write was lost, or a second instance is running.
#
#     gcc -c counting-guest.s && objcopy -O binary -j .text counting-guest.o guest.raw
        .code16
        .set BOOTS, 0x8000
        .set WRITES, BOOTS + 4
        .set FAULTS, BOOTS + 8
        .set SHUTDOWNS, BOOTS + 12
        .set EXPECTED, 0x9000
        .set FAILED, EXPECTED + 4
        .set READ, 0x0201               # BIOS functions, for one sector
        .set WRITE, 0x0301
        .set PM_STATUS, 0x600           # ACPI registers, where SeaBIOS puts them
        .set PM_ENABLE, 0x602
        .set PM_CONTROL, 0x604
        .set POWER_BUTTON, 0x100
        .set POWER_OFF, 0x2000

        xor %ax, %ax
        mov %ax, %ds
        mov %ax, %es
        movl $0, FAILED
        mov $PM_ENABLE, %dx
        mov $POWER_BUTTON, %ax
        out %ax, %dx
        mov $READ, %ax
        call transfer
        incl BOOTS

write:  incl WRITES
        mov WRITES, %eax
        mov %eax, EXPECTED
        xor %eax, %eax
        xchg %eax, FAILED
        add %eax, FAULTS
        mov $WRITE, %ax
        call transfer
        sti
        .rept 4                         # timer ticks of 55 ms
        hlt
        .endr
        mov $READ, %ax
        call transfer
        mov WRITES, %eax
        cmp EXPECTED, %eax
        je 1f
        incl FAULTS
1:      mov $PM_STATUS, %dx
        in %dx, %ax
        test $POWER_BUTTON, %ax
        jz write

        incl SHUTDOWNS
        mov $WRITE, %ax
        call transfer
        mov $PM_CONTROL, %dx
        mov $POWER_OFF, %ax
        out %ax, %dx
1:      hlt
        jmp 1b

transfer:
        mov $BOOTS, %bx
        mov $2, %cx                     # cylinder 0, sector 2
        mov $0x80, %dx                  # head 0, first disk
        int $0x13
        adcl $0, FAILED
        ret

        .org 510
        .word 0xaa55
