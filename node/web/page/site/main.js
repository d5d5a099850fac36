/** @file Entry point of the page on a static site (node/web/site/export.py). */

import "./install.js";
import "../main.js";
