/** The name under which containerd imports the image, and the chart's default. No public registry can serve an image of this name. */
export const IMAGE_REPOSITORY = 'localhost/lbd';
