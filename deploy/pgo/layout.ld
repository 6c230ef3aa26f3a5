/* Groups the functions by how often the training has run them. Linux maps code in units of 64 KiB, so a function that
   runs would otherwise make its unused neighbours resident. The linker of zig lacks `-z keep-text-section-prefix`. */
SECTIONS {
    .text.hot : { *(.text.hot .text.hot.*) }
    .text.unlikely : { *(.text.unlikely .text.unlikely.*) }
} INSERT AFTER .text;
