/* Swift's runtime marks a few of its constants as writable. In one section with them, all constants would be writable, and an idle
   process couldn't unmap them. */
SECTIONS {
    .data.constants : { INPUT_SECTION_FLAGS(SHF_WRITE) *(.rodata .rodata.*) }
} INSERT AFTER .data;
