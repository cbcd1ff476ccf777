// Adds each line of standard input as a mark to the dm-log-writes device "logged", up to the line "end".
// Starting dmsetup for each mark takes longer than a flush, which would hide an early acknowledgement.
#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>

int main(void) {
  int control = open("/dev/mapper/control", O_RDWR);
  char word[32];
  while (scanf("%31s", word) == 1) {
    // The last two fields are a struct dm_target_msg.
    struct { struct dm_ioctl head; __u64 sector; char text[64]; } request = {
      .head = {.version = {DM_VERSION_MAJOR}, .data_size = sizeof request, .data_start = sizeof request.head, .name = "logged"},
    };
    snprintf(request.text, sizeof request.text, "mark %s", word);
    if (ioctl(control, DM_TARGET_MSG, &request) != 0) break;
    if (strcmp(word, "end") == 0) return 0;
  }
  perror("mark");
  return 1;
}
